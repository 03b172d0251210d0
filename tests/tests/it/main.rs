//! The integration tests: a real `weir`, the stock Python client, real data, bytes on a socket.
//!
//! One binary, a module for each thing that must be true of the whole.

#![expect(clippy::unwrap_used, reason = "tests, and what they share, say what they expect by panicking")]

mod admin_options;
mod batches;
mod bounds;
mod class_filters;
mod client;
mod clients;
mod code;
mod command_line;
mod compatibility;
mod configuration;
mod doors;
mod escaping;
mod expressions;
mod failing;
mod files;
mod following;
mod forms;
mod gateway;
mod hanging;
mod house;
mod journey;
mod last_good;
mod later;
mod ledgers;
mod limits;
mod listing;
mod logs;
mod many;
mod matrix;
mod memory;
mod metrics;
mod network;
mod objects;
mod offload;
mod openapi;
mod patterns;
mod producers;
mod protocol;
mod pulls;
mod pulsar_admin;
mod quarantine;
mod races;
mod readers;
mod readme;
mod ready;
mod reference;
mod refusals;
mod registering;
mod released;
mod remoting;
mod replay;
mod restart;
mod rocketmq;
mod saved_files;
mod schemas;
mod shadow;
mod sharing;
mod sizes;
mod stock_admin;
mod storage;
mod unread;
mod why;
