//! The bytes of a host's notes of its copies, as release 0.30.0 encodes them.
