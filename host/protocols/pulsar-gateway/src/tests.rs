//! Tests of a running gateway between a scripted client and a scripted broker. They cover orders of events and
//! failures that a real cluster produces only by chance.

mod admission;
mod bypasses;
mod consumer;
mod damage;
mod dead_letter;
mod evaluation;
mod keep_alive;
mod login;
mod reconnecting;
mod relay;
mod script;
mod seeking;
mod slow_client;
