// Typecheck reports the compile errors of packages on other platforms. It reads the sources instead of compiling them,
// so a platform takes seconds instead of minutes. `make lint` runs it.
//
// Usage:
//
//	typecheck -platforms 'windows/amd64 darwin/arm64' [-test] PACKAGE...
package main
