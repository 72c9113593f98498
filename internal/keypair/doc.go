// Package keypair loads a TLS certificate and its private key. Unlike crypto/tls, it recognizes the formats that Java
// and Kafka users often have, and says how to convert them.
package keypair
