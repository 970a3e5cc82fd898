//! The web console of `weir console`.
