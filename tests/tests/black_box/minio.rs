//! A real bucket and a real network.
