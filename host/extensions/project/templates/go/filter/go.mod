module extension

go 1.27.0

require weir v0.0.0

// `weir build` keeps this copy of the SDK up to date.
replace weir => ./.weir/sdk
