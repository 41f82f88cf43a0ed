# The stop comes while the other state is being read. The resource must still get into this one.
resource "terraform_data" "first" {}

data "terraform_remote_state" "slow" {
  depends_on = [terraform_data.first]
  backend    = "local"
  config     = { path = "away/other.tfstate" }
}
