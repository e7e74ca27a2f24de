"""What an operator does and sees, on the simulated cluster."""
