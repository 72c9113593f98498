// Package certs builds the TLS configurations of a node's listeners. It loads configured certificates, reloads them
// when their files change, and generates a CA and a server certificate if none is configured.
package certs
