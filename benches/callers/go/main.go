// Command caller is the Go client, as benches/callers/README.md describes.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"time"

	"ticketing"
)

const (
	run  = 1500 * time.Millisecond
	wait = 30 * time.Second
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func work(client *ticketing.Client, key string) (acquires []int64) {
	options, isBlock := ticketing.Options{Wait: wait}, os.Args[1] == "block"
	for began := time.Now(); time.Since(began) < run; {
		asked := time.Now()
		if isBlock {
			note := func(context.Context, *ticketing.Ticket) error {
				acquires = append(acquires, time.Since(asked).Microseconds())
				return nil
			}
			must(0, client.WithLock(context.Background(), key, options, note))
			continue
		}
		ticket := must(client.Acquire(context.Background(), key, ticketing.Options{Wait: wait, Lease: wait}))
		acquires = append(acquires, time.Since(asked).Microseconds())
		must(ticket.Release(context.Background()))
	}
	return acquires
}

func rate(client *ticketing.Client, tasks int) map[string]any {
	began, results := time.Now(), make(chan []int64)
	for task := 0; task < tasks; task++ {
		go func(key string) { results <- work(client, key) }(fmt.Sprintf("rate-%d", task))
	}
	var acquires []int64
	for task := 0; task < tasks; task++ {
		acquires = append(acquires, <-results...)
	}
	return map[string]any{"acquires_us": acquires, "seconds": time.Since(began).Seconds()}
}

func hold(client *ticketing.Client, prefix string) map[string]any {
	var tickets []*ticketing.Ticket
	options := ticketing.Options{Wait: wait, Lease: 3 * time.Second, Renew: true}
	for number := 0; number < 8; number++ {
		tickets = append(tickets, must(client.Acquire(context.Background(), fmt.Sprintf("%s-%d", prefix, number), options)))
		time.Sleep(125 * time.Millisecond)
	}
	fmt.Println()
	must(io.ReadAll(os.Stdin))
	lost := 0
	for _, ticket := range tickets {
		if outcome, _ := ticket.Release(context.Background()); outcome != ticketing.Released {
			lost++
		}
	}
	return map[string]any{"lost": lost}
}

func main() {
	client := must(ticketing.New(must(ticketing.ConfigFromEnv())))
	defer client.Close()
	var result map[string]any
	if os.Args[1] == "hold" {
		result = hold(client, os.Args[2])
	} else {
		tasks := must(strconv.Atoi(os.Args[2]))
		rate(client, tasks)
		result = rate(client, tasks)
	}
	fmt.Println(string(must(json.Marshal(result))))
}
