//! Each promise, broken and kept in a few events.
