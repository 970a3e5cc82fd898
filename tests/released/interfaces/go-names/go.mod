module weir.dev/tests/go-names

go 1.26
