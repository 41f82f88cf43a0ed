// Prints its token, and renews its lock. It ends only if the lock is lost.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"ticketing"
)

func hold(ctx context.Context, ticket *ticketing.Ticket) error {
	fmt.Println(ticket.Token())
	<-ctx.Done()
	return ctx.Err()
}

func main() {
	config, err := ticketing.ConfigFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	client, err := ticketing.New(config)
	if err != nil {
		log.Fatal(err)
	}
	options := ticketing.Options{Wait: 2 * time.Minute, Lease: 10 * time.Second, Renew: true, Retry: true}
	log.Fatal(client.WithLock(context.Background(), os.Args[1], options, hold))
}
