// Ratelimit enforces a request limit that any number of processes can share. With "make run" running:
//
//	bin/felixctl --config data/dev/felixctl.toml cache create limits --durable=false
//	go run ./client/examples/ratelimit
package main
