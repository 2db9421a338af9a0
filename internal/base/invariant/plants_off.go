//go:build !plants

package invariant

// Plants lets tests plant bugs, to show that the checks find them.
const Plants = false
