// This program creates, migrates and removes a VM with the client that oapi-codegen has written beside it.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	local := &http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", os.Args[1]) }}}
	ctx, c := context.Background(), must(NewClientWithResponses("http://scstore", WithHTTPClient(local)))
	const name = "shop/web"
	created := must(c.CreateVMWithResponse(ctx, CreateVM{Name: new(name), Cpus: new(1), MemoryBytes: new(int64(64 << 20)), Image: new("boot")}))
	if created.JSON201 == nil {
		log.Fatalf("%s", created.Body)
	}
	must(c.StartVMWithResponse(ctx, name))
	moved := must(c.MigrateVMWithResponse(ctx, name, &MigrateVMParams{Stream: new(false)}, Migrate{To: new("b")}))
	fmt.Println(moved.JSON200.To, must(c.VMWithResponse(ctx, name)).JSON200.State)
	fmt.Println(*must(c.RemoveVMWithResponse(ctx, name, &RemoveVMParams{Force: new(true)})).JSON200.Removed)
	fmt.Println(must(c.VMWithResponse(ctx, name)).JSONDefault.Code == "not_found")
}
