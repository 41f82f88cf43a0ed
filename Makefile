# One entry point for the project's scripts. `make` lists the tasks and all scripts; ARGS is passed on to the script.
.DEFAULT_GOAL := help
.PHONY: help dev test fast gate lint clients rust-client fuzz bugs bench book kubernetes publishing release-fixtures

help: ## list the tasks and the scripts
	@echo Tasks:
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-18s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)
	@printf '\nScripts, each with its usage at its top:\n'
	@.ci/scripts

dev: ## run a local three-node cluster
	cargo ticketing dev $(ARGS)

test: ## run the Rust tests; ARGS=NAME picks some
	cargo test $(ARGS)

fast: ## run the checks that start no server
	.ci/run fast

gate: ## run the gate; ARGS=full runs the full one, ARGS='PART...' picks parts
	.ci/run $(ARGS)

lint: ## lint new Python, Go, TypeScript, Java and shell files
	.ci/run lint

clients: ## test the clients; ARGS=LANGUAGE picks one
	clients/test $(ARGS)

rust-client: ## check the Rust client as a published crate
	.ci/run build rust_client

fuzz: ## fuzz every target; ARGS=SECONDS
	tests/fuzz/run $(ARGS)

bugs: ## check that the planted bugs are found
	jepsen/bugs/run $(ARGS)

bench: ## run benchmarks; without ARGS, list them
	benches/run $(ARGS)

book: ## build the manual as a book in target/book
	docs/book/build target/book

kubernetes: ## test the manifests and the chart on a real Kubernetes
	.ci/run build real_kubernetes

publishing: ## try a release against local stand-ins for the registries
	.ci/run build aarch64 publishing

release-fixtures: ## record the data and interfaces of a release; ARGS=COMMIT
	tests/it/released/add $(ARGS)
