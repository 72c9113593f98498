// Package disk checks the server's behaviour on a full disk. It mounts a small tmpfs and therefore requires root.
//
// While the disk is full, produce requests may fail only with KAFKA_STORAGE_ERROR and reads must succeed. Writes must
// resume when space is freed, and no acknowledged record may be lost. Some rounds kill the server while the disk is
// full.
package disk
