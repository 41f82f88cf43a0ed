script:
	./worker.sh
python:
	./worker.py
nested:
	$(MAKE) script
apply:
	tofu apply -auto-approve
