// Package console tests the web console in headless Chromium against real clusters. It requires chromium on the
// PATH, and Node for the identity provider. Every test fails on a script error or a violation of the content security
// policy.
//
// To save a light and a dark screenshot of every screen, pass a directory:
//
//	go test ./console -screenshots /tmp/screenshots
package console
