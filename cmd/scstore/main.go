package main

import (
	"context"
	"fmt"
	"os"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/volumes"
	_ "scstore/internal/base/workdir" // acts before the libraries are initialized
)

func main() {
	if err := volumes.Remount(os.Args); err != nil {
		fmt.Fprintln(os.Stderr, "scstore:", err)
		os.Exit(cli.ExitFailure)
	}
	ctx, stop := cli.Interruptible(context.Background())
	code := run(ctx, volumes.CommandLine(os.Args), &cli.Env{
		Stdin:  os.Stdin,
		Stdout: cli.NewOutput(os.Stdout),
		Stderr: os.Stderr,
		Getenv: os.Getenv,
	})
	stop()
	os.Exit(code)
}
