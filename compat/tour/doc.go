// Package tour runs the commands and programs of the README, the tour and several guides. It uses a private network
// namespace, because those pages rely on the default ports.
package tour
