// Package httphost protects plain HTTP listeners against DNS rebinding, in which a web page points its own host name at
// a private address and then reads from it through its visitor's browser. The request still carries the page's name, so
// the listener accepts only names that such a page cannot have. The package has no locks.
package httphost
