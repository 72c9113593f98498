// Package native tests the Felix binary with the upstream native protocol client, felix-client from PyPI, at the
// version pinned in python/requirements.txt. The tests are black-box and run the server in development mode.
//
// python/agent.py drives the client, in one process for its blocking API and one for its asyncio API. Tests share a
// server unless they need special settings. A QUIC relay records the frames that the client sends, a UDP proxy
// records datagram sizes, and a stub server sends scripted responses. With these, the tests verify the client
// behaviour described in docs/reference/native-protocol.md.
//
// The client resumes a subscription automatically after it loses its connection or overflows its 256-frame queue. To
// show that a subscription was never interrupted, a test must therefore check the server's connection count.
//
// Environment variables:
//   - PEER and FELIX_BIN: see package harness. The tests run only against Felix.
//   - NATIVE_PYTHON: the Python interpreter that has the client installed.
//   - NATIVE_IDLE: the idle period of TestIdleSubscription (default 60s, or 15s if CI is set).
package native
