// Package nativeconn connects felixctl to the native listener, and provides that protocol to produce and consume.
package nativeconn
