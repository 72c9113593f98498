// Package oidctest provides an OpenID Connect provider for the console's tests.
package oidctest
