module weir.dev/tests/go-amqp

go 1.26.8

require github.com/Azure/go-amqp v1.7.0
