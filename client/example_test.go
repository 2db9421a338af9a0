package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"scstore"
	"scstore/client"
)

func Example() {
	c, err := client.New(os.Getenv("SCSTORE_API"), os.Getenv("SCSTORE_TOKEN"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()

	volume, err := c.CreateVolume(ctx, client.CreateVolume{Name: "db/data", SizeBytes: 1 << 30})
	fmt.Println(volume.Name, volume.SizeBytes, err)

	snapshot, err := c.CreateSnapshot(ctx, "db/data@monday", nil)
	fmt.Println(snapshot.Name, err)

	_, err = c.Remove(ctx, client.KindVolume, "db/logs", client.RemoveOptions{})
	fmt.Println(errors.Is(err, scstore.ErrNotFound))
	// Output:
	// db/data 1073741824 <nil>
	// db/data@monday <nil>
	// true
}
