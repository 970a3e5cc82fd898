//! Tests of the stores through their public interface.

mod both;
mod damage;
mod garbage;
mod payloads;
