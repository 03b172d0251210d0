module weir

go 1.24.0
