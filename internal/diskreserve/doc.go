// Package diskreserve sets aside disk space and inodes so that a node can still restart, change metadata and delete
// data when its volume is full.
//
// The reserve is a directory of ballast files. Each has length zero and owns one inode and an equal share of
// preallocated blocks; this is called a unit. Unlike a free-space threshold, ballast needs no accounting on the append
// path, and it also works when another program fills the volume.
//
// When the volume fills up, the Reserve rejects client records and then deletes most of the ballast. It accepts records
// again only after it has recreated all of it. The files hold no state, so they are never synced.
//
// Reserve.mu is a leaf lock. It is held while ballast files are created or removed.
package diskreserve
