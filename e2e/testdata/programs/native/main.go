// This program of another module creates, migrates and removes a VM with package client.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"scstore"
	"scstore/client"
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	ctx, c := context.Background(), must(client.New("unix:"+os.Args[1], ""))
	defer c.Close()
	const name = "shop/web"
	must(c.CreateVM(ctx, client.CreateVM{Name: name, CPUs: 1, MemoryBytes: 64 << 20, Image: "boot"}))
	must(c.StartVM(ctx, name))
	moved := must(c.MigrateVM(ctx, name, client.Migrate{To: "b"}, nil))
	fmt.Println(moved.To, must(c.VM(ctx, name)).State)
	fmt.Println(must(c.RemoveVM(ctx, name, client.RemoveOptions{Force: true})).Removed)
	_, err := c.VM(ctx, name)
	fmt.Println(errors.Is(err, scstore.ErrNotFound))
}
