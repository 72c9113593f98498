// Package mirrortypes defines the plan and the state of a mirror, as package mirror reports them. The control API
// returns these types as JSON, so their names and struct tags are part of its contract. The API's clients import the
// package through admin/api/apitypes, so it has no dependencies.
//
// This package may change in any release; see docs/reference/compatibility.md.
package mirrortypes
