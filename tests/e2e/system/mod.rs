//! Whole deployments: hosts in namespaces, the manual's recipes, and third-party programs.

mod address;
mod axum;
mod cronsim;
mod examples;
mod hosts;
mod programs;
mod recipes;
mod year;
