// Package kafkaimage interprets the variables, JAAS files and volumes of Kafka's container images, for the open mode of
// the development container. Most of its tests are in package config, which applies the result.
package kafkaimage
