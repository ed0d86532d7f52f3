//! Files and flags as people have them.
