//! What the HTTP ports take, count and cancel.
