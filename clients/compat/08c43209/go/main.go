// Written against the Go client of the release 08c43209. It must keep working, so do not update it.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"ticketing"
)

// unitWarnings receives the warnings about the option Remember.
type unitWarnings chan string

func (w unitWarnings) Debug(string, ...any) {}

func (w unitWarnings) Warn(message string, details ...any) {
	if strings.Contains(fmt.Sprint(details...), "Remember") {
		w <- message
	}
}

// A duration without a unit gets one warning, and its calls still run.
func main() {
	const calls = 2
	warnings := make(unitWarnings, calls)
	client, err := ticketing.New(ticketing.Config{Addresses: os.Args[1:], Logger: warnings})
	if err != nil {
		log.Panic(err)
	}
	defer client.Close()
	runs := 0
	work := func(context.Context, *ticketing.Ticket) error {
		runs++
		return nil
	}
	for call := 0; call < calls; call++ {
		options := ticketing.OnceOptions{ID: fmt.Sprint(time.Now().UnixNano()), Wait: 2 * time.Minute, Remember: 86400}
		if _, err := client.Once(context.Background(), "go-seventh", options, work); err != nil {
			log.Panic(err)
		}
	}
	if runs != calls || len(warnings) != 1 {
		log.Panicf("%d runs and %d warnings", runs, len(warnings))
	}
}
