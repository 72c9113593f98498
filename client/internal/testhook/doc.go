// Package testhook lets the tests in client/integration observe the client's internal state.
//
// Those tests start servers. They cannot be in package client, because go mod tidy would then download the server's
// dependencies for every application that imports the client.
package testhook
