// Configwatch keeps a local copy of the settings under "shop/" and prints it after each change. With "make run"
// running:
//
//	bin/felixctl cache create settings
//	go run ./client/examples/configwatch &
//	bin/felixctl cache put settings shop/theme dark
package main
