// Package pace lets a client's timeouts limit the time without progress, instead of the total time, even if its
// library has only total deadlines. See docs/design/slow-links.md.
//
// A [Clock] stops while a host name is looked up, and while a message is moving at a minimum rate. On a fast network
// both take almost no time, so a timeout on that clock behaves like any other: a silent server and a loop of retries
// reach it equally soon. A [Sizer] keeps requests small enough for results to arrive regularly.
package pace
