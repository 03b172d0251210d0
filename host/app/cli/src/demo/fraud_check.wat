;; A filter that accepts payments by their properties `risk` and `amount`. `fraud_check.rs` fills in the two
;; upper-case placeholders, and `wit/weir.wit` has the layout of a batch.
;;
;; Memory: the result at 16, zero-terminated texts from 64, the log line at 768, and the argument from 8192.
(component
  (import "weir:extension/host@1.0.0" (instance $host
    (export "log" (func (param "level" u8) (param "text" string)))))
  (core module $heap (memory (export "memory") 1))
  (core instance $heap (instantiate $heap))
  (alias core export $heap "memory" (core memory $memory))
  (core func $log (canon lower (func $host "log") (memory $memory)))

  (core module $main
    (import "heap" "memory" (memory 1))
    (import "host" "log" (func $log (param i32 i32 i32)))
    (global $min_risk (mut i64) (i64.const 80))
    (global $min_amount (mut i64) (i64.const 0))
    (global $logs_matches (mut i32) (i32.const 0))
    (data (i32.const 64) "risk\":")
    (data (i32.const 96) "amount\":")
    (data (i32.const 128) "matches\":true")
    (data (i32.const 160) "flagged a payment of ")
    (data (i32.const 192) " EUR with risk score ")
    (data (i32.const 256) "[{\"property\":\"risk\",\"as\":\"i64\"},{\"property\":\"amount\",\"as\":\"i64\"}]")
    (data (i32.const 1024) "DESCRIPTION")

    ;; Grows the memory until it contains the address.
    (func $reserve (param $address i32)
      (loop $next
        (if (i32.ge_u (i32.shr_u (local.get $address) (i32.const 16)) (memory.size))
          (then
            (br_if $next (i32.ne (memory.grow (i32.const 1)) (i32.const -1)))
            (unreachable)))))

    ;; Each call has only one argument, so all calls can use the same address.
    (func (export "realloc") (param i32 i32 i32) (param $size i32) (result i32)
      (call $reserve (i32.add (i32.const 8192) (local.get $size)))
      (i32.const 8192))

    (func $ok (param $address i32) (param $length i32) (result i32)
      (i32.store (i32.const 20) (local.get $address))
      (i32.store (i32.const 24) (local.get $length))
      (i32.const 16))

    (func $length (param $text i32) (result i32)
      (local $n i32)
      (loop $next
        (if (i32.load8_u (i32.add (local.get $text) (local.get $n)))
          (then (local.set $n (i32.add (local.get $n) (i32.const 1))) (br $next))))
      (local.get $n))

    ;; Returns the address after the first occurrence of a word in a text, or 0.
    (func $after (param $text i32) (param $word i32) (result i32)
      (local $n i32) (local $wanted i32)
      (loop $next
        (local.set $wanted (i32.load8_u (i32.add (local.get $word) (local.get $n))))
        (if (i32.eqz (local.get $wanted)) (then (return (i32.add (local.get $text) (local.get $n)))))
        (if (i32.eq (local.get $wanted) (i32.load8_u (i32.add (local.get $text) (local.get $n))))
          (then (local.set $n (i32.add (local.get $n) (i32.const 1))))
          (else (local.set $n (i32.const 0)) (local.set $text (i32.add (local.get $text) (i32.const 1)))))
        (br_if $next (i32.load8_u (local.get $text))))
      (i32.const 0))

    ;; Returns the number after a key. The host passes compact JSON that matches the schema.
    (func $setting (param $config i32) (param $key i32) (param $default i64) (result i64)
      (local $at i32) (local $digit i64) (local $number i64)
      (local.set $at (call $after (local.get $config) (local.get $key)))
      (loop $next
        (local.set $digit (i64.sub (i64.load8_u (local.get $at)) (i64.const 48)))
        (if (i64.lt_u (local.get $digit) (i64.const 10))
          (then
            (local.set $number (i64.add (i64.mul (local.get $number) (i64.const 10)) (local.get $digit)))
            (local.set $at (i32.add (local.get $at) (i32.const 1)))
            (br $next))))
      (select (local.get $number) (local.get $default) (local.get $at)))

    ;; Writes a number in decimal, and returns the address after it.
    (func $digits (param $at i32) (param $number i64) (result i32)
      (if (i64.ge_u (local.get $number) (i64.const 10))
        (then (local.set $at (call $digits (local.get $at) (i64.div_u (local.get $number) (i64.const 10))))))
      (i64.store8 (local.get $at) (i64.add (i64.rem_u (local.get $number) (i64.const 10)) (i64.const 48)))
      (i32.add (local.get $at) (i32.const 1)))

    ;; Writes a text and a number, and returns the address after them.
    (func $append (param $at i32) (param $text i32) (param $number i64) (result i32)
      (memory.copy (local.get $at) (local.get $text) (call $length (local.get $text)))
      (call $digits (i32.add (local.get $at) (call $length (local.get $text))) (local.get $number)))

    ;; Returns a cell of an i64 column. A missing one is 0.
    (func $cell (param $batch i32) (param $slot i32) (param $row i32) (result i64)
      (local $column i32)
      (local.set $column (local.get $batch))
      (loop $next
        (local.set $column (i32.add (local.get $column) (i32.const 16)))
        (br_if $next (i32.ne (i32.load16_u (local.get $column)) (local.get $slot))))
      ;; A constant column has one cell.
      (if (i32.and (i32.load8_u offset=3 (local.get $column)) (i32.const 1))
        (then (local.set $row (i32.const 0))))
      (i64.load (i32.add
        (i32.add (local.get $batch) (i32.load offset=12 (local.get $column)))
        (i32.mul (local.get $row) (i32.const 8)))))

    ;; Returns 0 to accept, or 1 to reject.
    (func $verdict (param $risk i64) (param $amount i64) (result i32)
      (local $end i32)
      (if (i64.lt_s (local.get $amount) (global.get $min_amount)) (then (return (i32.const 1))))
      (if (i32.and
            (i64.lt_s (local.get $risk) (global.get $min_risk))
            (i64.lt_s (local.get $amount) (i64.const LARGE_AMOUNT)))
        (then (return (i32.const 1))))
      (if (global.get $logs_matches)
        (then
          (local.set $end (call $append (i32.const 768) (i32.const 160) (local.get $amount)))
          (local.set $end (call $append (local.get $end) (i32.const 192) (local.get $risk)))
          (call $log (i32.const 2) (i32.const 768) (i32.sub (local.get $end) (i32.const 768)))))
      (i32.const 0))

    (func (export "describe") (result i32)
      ;; A plain string has no discriminant before its address.
      (i32.add (call $ok (i32.const 1024) (call $length (i32.const 1024))) (i32.const 4)))

    (func (export "configure") (param $config i32) (param $size i32) (result i32)
      (i32.store8 (i32.add (local.get $config) (local.get $size)) (i32.const 0))
      (global.set $min_risk (call $setting (local.get $config) (i32.const 64) (global.get $min_risk)))
      (global.set $min_amount (call $setting (local.get $config) (i32.const 96) (global.get $min_amount)))
      (global.set $logs_matches (call $after (local.get $config) (i32.const 128)))
      (call $ok (i32.const 256) (call $length (i32.const 256))))

    (func (export "judge") (param $batch i32) (param $size i32) (result i32)
      (local $rows i32) (local $row i32) (local $verdicts i32)
      (local.set $rows (i32.load offset=4 (local.get $batch)))
      (local.set $verdicts (i32.add (local.get $batch) (local.get $size)))
      (call $reserve (i32.add (local.get $verdicts) (local.get $rows)))
      (loop $next
        (if (i32.lt_u (local.get $row) (local.get $rows))
          (then
            (i32.store8 (i32.add (local.get $verdicts) (local.get $row))
              (call $verdict
                (call $cell (local.get $batch) (i32.const 0) (local.get $row))
                (call $cell (local.get $batch) (i32.const 1) (local.get $row))))
            (local.set $row (i32.add (local.get $row) (i32.const 1)))
            (br $next))))
      (call $ok (local.get $verdicts) (local.get $rows))))

  (core instance $main (instantiate $main
    (with "heap" (instance $heap))
    (with "host" (instance (export "log" (func $log))))))
  (alias core export $main "realloc" (core func $realloc))
  (func $describe (result string)
    (canon lift (core func $main "describe") (memory $memory) (realloc $realloc)))
  (func $configure (param "config" string) (result (result string (error string)))
    (canon lift (core func $main "configure") (memory $memory) (realloc $realloc)))
  (func $judge (param "batch" (list u8)) (result (result (list u8) (error string)))
    (canon lift (core func $main "judge") (memory $memory) (realloc $realloc)))
  (instance $meta (export "describe" (func $describe)) (export "configure" (func $configure)))
  (instance $filter (export "judge" (func $judge)))
  (export "weir:extension/meta@1.0.0" (instance $meta))
  (export "weir:extension/filter@1.0.0" (instance $filter)))
