"""Transcripts of the agreed order and of rounds."""
