// Package tour runs the commands and programs of the README and of docs/guides/tour.md. It uses a private network
// namespace, because those pages rely on the default ports.
package tour
