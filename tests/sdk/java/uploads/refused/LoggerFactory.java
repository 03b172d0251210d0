package org.slf4j;

/** Has the name of a stand-in. */
public class LoggerFactory {
}
