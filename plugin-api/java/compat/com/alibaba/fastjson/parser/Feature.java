package com.alibaba.fastjson.parser;

/** weir's stand-in for fastjson's enum. It has no constants, so code that selects a feature does not build. */
public enum Feature {
}
