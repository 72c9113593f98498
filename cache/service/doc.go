// Package service executes cache calls for any front end, on the node that leads the key's shard.
package service
