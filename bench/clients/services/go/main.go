// Measures a Go client with one call or one handler for each message of 100 bytes.
//
//	bench-go SYSTEM TASK ADDRESS NAME COUNT
//
// It prints the seconds, and the resident KiB after a fifth of the messages and at the end.
package main

import (
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"
)

var tasks = map[string]func(*run){
	"weir publish":  weirPublish,
	"weir handle":   weirHandle,
	"weir lone":     weirLone,
	"weir call":     weirCall,
	"kafka publish": kafkaPublish,
	"kafka handle":  kafkaHandle,
	"nats publish":  natsPublish,
	"nats handle":   natsHandle,
}

// run is one measurement. Its time starts with the first message.
type run struct {
	address string
	name    string
	count   int
	value   []byte

	seen       int
	began      time.Time
	kibAtFifth int
}

// step counts a message, and reports whether it is the last one.
func (r *run) step() bool {
	if r.seen == 0 {
		r.began = time.Now()
	}
	if r.seen == r.count/5 {
		r.kibAtFifth = residentKiB()
	}

	r.seen++
	return r.seen == r.count
}

func (r *run) repeat(publish func()) {
	for range r.count {
		r.step()
		publish()
	}
}

func (r *run) finish() {
	fmt.Printf("%.6f %d %d\n", time.Since(r.began).Seconds(), r.kibAtFifth, residentKiB())
}

func residentKiB() int {
	var virtualPages, residentPages int
	must(fmt.Sscan(string(must(os.ReadFile("/proc/self/statm"))), &virtualPages, &residentPages))
	return residentPages * os.Getpagesize() / 1024
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[Value any](value Value, err error) Value {
	check(err)
	return value
}

func main() {
	const usage = "usage: bench-go weir|kafka|nats publish|handle|lone|call ADDRESS NAME COUNT"
	if len(os.Args) != 6 {
		log.Fatal(usage)
	}
	task := tasks[os.Args[1]+" "+os.Args[2]]
	count, err := strconv.Atoi(os.Args[5])
	if task == nil || err != nil || count < 1 {
		log.Fatal(usage)
	}

	value := make([]byte, 100)
	must(rand.Read(value))
	task(&run{address: os.Args[3], name: os.Args[4], count: count, value: value})
}
