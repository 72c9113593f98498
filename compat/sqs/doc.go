// Package sqs tests the SQS API with Celery, sqs-consumer, Spring Cloud AWS, four AWS SDKs and moto's test suite. The
// programs are the examples of docs/guides/sqs.md. See README.md for the results.
//
// The tests run in a network namespace, so that no client can reach AWS. With -short, only the guide's Python examples
// run, and need no namespace.
package sqs
