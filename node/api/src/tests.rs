//! Tests of all protocols together.

mod table;
