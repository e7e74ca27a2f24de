"""The time of a turn (`clock`), and the turns that no input causes (`timer`)."""
