//! RocketMQ's filter server, with the Java compiler.

mod java_source;
