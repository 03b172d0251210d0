package com.alibaba.fastjson;

import com.alibaba.fastjson.parser.Feature;
import weir.internal.Utf8;
import weir.runtime.Host;

/** weir's stand-in for the class of fastjson 1.2.29. It handles trees, but not beans. */
public abstract class JSON {
    JSON() {
    }

    public static Object parse(String text) {
        return text == null ? null : new TreeParser(text).document();
    }

    public static Object parse(byte[] bytes, Feature... features) {
        String text = Utf8.decode(bytes);
        if (text == null) {
            throw Host.unsupported("weir's fastjson reads only valid UTF-8");
        }
        return parse(text);
    }

    public static JSONObject parseObject(String text) {
        return (JSONObject) parse(text);
    }

    public static JSONArray parseArray(String text) {
        return toArray(parse(text));
    }

    static JSONArray toArray(Object value) {
        if (value != null && !(value instanceof JSONArray)) {
            throw new JSONException("syntax error, expect [");
        }
        return (JSONArray) value;
    }

    public static String toJSONString(Object value) {
        return new TreeWriter().write(value).toString();
    }

    public final String toJSONString() {
        return toJSONString(this);
    }

    @Override
    public final String toString() {
        return toJSONString();
    }
}
