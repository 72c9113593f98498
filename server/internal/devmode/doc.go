// Package devmode manages the credentials of development mode, in which a node signs its own tokens and writes them
// to <data-dir>/dev. These tokens are verified like any others.
//
// The development signing key has a distinctive ID prefix, so a node that leaves development mode can retire it even
// if the key file is gone. A retired key is never published again.
package devmode
