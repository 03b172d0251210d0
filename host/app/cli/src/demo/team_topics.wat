;; A lister. A client with the property `team` sees that team's topics, and any other sees those of the standard tier.
;;
;; Memory: the result at 16, texts from 64, and the argument from 1024.
(component
  (import "weir:extension/topics@1.0.0" (instance $topics
    (export "set" (type $set (sub resource)))
    (export "with-property" (func (param "key" string) (param "value" string) (result (own $set))))))
  (alias export $topics "set" (type $set))
  (core module $heap (memory (export "memory") 16))
  (core instance $heap (instantiate $heap))
  (alias core export $heap "memory" (core memory $memory))
  (core func $with_property (canon lower (func $topics "with-property") (memory $memory)))

  (core module $main
    (import "heap" "memory" (memory 1))
    (import "topics" "with-property" (func $with_property (param i32 i32 i32 i32) (result i32)))
    (data (i32.const 64) "\"team\":\"")
    (data (i32.const 80) "tier")
    (data (i32.const 96) "standard")
    (data (i32.const 112) "[]")
    (data (i32.const 128) "{\"class\":\"demo.TeamTopics\",\"kinds\":[\"lister\"],\"version\":\"1.0.0\",\"contract\":\"1.0\",\"schema\":{}}")

    (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024))

    (func $ok (param $first i32) (param $second i32) (result i32)
      (i32.store (i32.const 20) (local.get $first))
      (i32.store (i32.const 24) (local.get $second))
      (i32.const 16))

    (func (export "describe") (result i32)
      (i32.add (call $ok (i32.const 128) (i32.const 93)) (i32.const 4)))

    (func (export "configure") (param i32 i32) (result i32)
      (call $ok (i32.const 112) (i32.const 2)))

    ;; Returns the topics of the team whose name starts at an address and ends at a quote.
    (func $of_team (param $name i32) (result i32)
      (local $n i32)
      (loop $next
        (if (i32.ne (i32.load8_u (i32.add (local.get $name) (local.get $n))) (i32.const 34))
          (then (local.set $n (i32.add (local.get $n) (i32.const 1))) (br $next))))
      (call $with_property (i32.const 65) (i32.const 4) (local.get $name) (local.get $n)))

    (func (export "answer") (param $at i32) (param $left i32) (result i32)
      (loop $next
        (if (i64.eq (i64.load (local.get $at)) (i64.load (i32.const 64)))
          (then (return (call $ok (call $of_team (i32.add (local.get $at) (i32.const 8))) (i32.const 0)))))
        (local.set $at (i32.add (local.get $at) (i32.const 1)))
        (br_if $next (local.tee $left (i32.sub (local.get $left) (i32.const 1)))))
      (call $ok (call $with_property (i32.const 80) (i32.const 4) (i32.const 96) (i32.const 8)) (i32.const 0))))

  (core instance $main (instantiate $main
    (with "heap" (instance $heap))
    (with "topics" (instance (export "with-property" (func $with_property))))))
  (alias core export $main "realloc" (core func $realloc))
  (func $describe (result string)
    (canon lift (core func $main "describe") (memory $memory) (realloc $realloc)))
  (func $configure (param "config" string) (result (result string (error string)))
    (canon lift (core func $main "configure") (memory $memory) (realloc $realloc)))
  (func $answer (param "request" string) (result (result (own $set) (error string)))
    (canon lift (core func $main "answer") (memory $memory) (realloc $realloc)))
  (instance $meta (export "describe" (func $describe)) (export "configure" (func $configure)))
  (instance $lister (export "answer" (func $answer)))
  (export "weir:extension/meta@1.0.0" (instance $meta))
  (export "weir:extension/lister@1.0.0" (instance $lister)))
