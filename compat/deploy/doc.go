// Package deploy tests the files in the repository's deploy directory. TestImage uses Podman and needs root. The
// other tests need no container engine.
package deploy
