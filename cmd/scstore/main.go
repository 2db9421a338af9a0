package main

import (
	"context"
	"fmt"
	"os"

	_ "scstore/internal/base/workdir" // acts before the libraries are initialized
)

func main() {
	if err := remount(os.Args); err != nil {
		fmt.Fprintln(os.Stderr, "scstore:", err)
		os.Exit(exitFailure)
	}
	ctx, stop := interruptible(context.Background())
	code := run(ctx, commandLine(os.Args), &environ{
		stdin:  os.Stdin,
		stdout: &output{w: os.Stdout},
		stderr: os.Stderr,
		getenv: os.Getenv,
	})
	stop()
	os.Exit(code)
}
