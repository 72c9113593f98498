// Package deploy tests the files in the repository's deploy directory without a container engine.
package deploy
