// Package tiered tests tiered storage with real servers, third-party clients and SeaweedFS.
//
// TestDiskUseStaysBounded writes 2 GB, and runs only if FELIX_TEST_TIERED_LARGE is set.
package tiered
