// Package console serves the web console under /console on the API listener.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// The console is a client of the REST, Kafka and native front ends and of the schema registry. It sends each request
// with the signed-in user's tokens and has no credentials of its own, so the front ends decide what the user may do.
// The only other data is the history of charts, which it shows beside values that the user has been allowed to read.
// The tokens stay in the node's memory, and the browser holds only a random session ID.
//
// Pages are rendered on the server. A form posts to the URL of its page, which is rendered again if the action fails.
// A form that is sent twice acts once; see submissions. The content security policy allows only the embedded scripts
// and styles.
//
// A console without sessions has no goroutine or timer. sessionStore.mu is acquired before session.mu.
package console
