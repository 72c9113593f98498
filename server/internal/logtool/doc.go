// Package logtool implements "felix log inspect" and "felix log verify", which check the logs of a stopped node
// without modifying them.
package logtool
