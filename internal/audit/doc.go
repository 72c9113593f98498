// Package audit records authentication failures, denied requests and administrative changes in the logger "audit".
//
// Any client can cause failures and denials, so their entries are limited per source and in total. The next entry
// reports how many were suppressed. Changes are never suppressed. No lock is held while an entry is written.
package audit
