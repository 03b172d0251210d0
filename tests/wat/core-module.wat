;; A core WebAssembly module, not a component.
(module
  (memory (export "memory") 1)
  (func (export "judge") (param i32 i32) (result i32) (i32.const 0)))
