// Package testutil holds the test helpers that several packages share: polling, golden files and scripted tests.
//
// Only tests import it. It registers the -rewrite flag, which updates golden files instead of comparing them.
package testutil
