// Package tour runs the commands and programs of the README, the tour and the queue guide. It uses a private network
// namespace, because those pages rely on the default ports.
package tour
