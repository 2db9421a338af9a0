// Package userinput reads what people write: files of text, public keys, user data, subnets. It
// accepts the spellings that have one meaning, whatever program saved them, and refuses the
// others with the right one. Hosts use it, too: not every program calls their API through the
// command line.
package userinput
