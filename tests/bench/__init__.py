"""Tests of makobench."""
