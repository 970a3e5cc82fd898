//! The backups of `weir backup` and `weir restore`.
