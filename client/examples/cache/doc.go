// Cache shows a session, a lock and a rate limiter. With "make run" running:
//
//	bin/felixctl cache create sessions
//	go run ./client/examples/cache
package main
