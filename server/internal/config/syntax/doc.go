// Package syntax has what reading Felix's settings and the variables of Kafka's images have in common.
package syntax
