// Command testcontainers starts the image in its argument with the Kafka module of Testcontainers for Go. The programs
// for Java, Node and Python beside it do the same. For each container, they print "started NAME ID ADDRESS" and wait
// for a line of input, while TestImage in the parent directory uses the container.
//
// It is a module of its own because of its dependencies.
package main
