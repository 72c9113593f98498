// Package importer copies one schema registry into another through their REST APIs, with the same IDs. Both felixctl
// and mirrors use it.
package importer
