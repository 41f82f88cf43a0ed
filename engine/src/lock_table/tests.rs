//! The lock table as stories and as properties.

mod places;
mod properties;
mod scripts;
