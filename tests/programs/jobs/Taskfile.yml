version: "3"
tasks:
  step: ./step
  worker: ./worker.sh
